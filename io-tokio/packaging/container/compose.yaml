# Three members for development, without TLS: docker compose up, or podman-compose up.
#
# First build the image, or load and tag it, as docs/install.md says. Other services of this file
# reach the members at quorate-1:2379 to quorate-3:2379, and this machine at 127.0.0.1:12379,
# 22379 and 32379.
x-member: &member
  image: quorate:latest
  command: [--join, "http://quorate-1,http://quorate-2,http://quorate-3"]
  restart: unless-stopped

services:
  quorate-1:
    <<: *member
    hostname: quorate-1
    ports: ["127.0.0.1:12379:2379"]
    volumes: ["quorate-1:/var/lib/quorate"]
  quorate-2:
    <<: *member
    hostname: quorate-2
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["quorate-2:/var/lib/quorate"]
  quorate-3:
    <<: *member
    hostname: quorate-3
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["quorate-3:/var/lib/quorate"]

volumes:
  quorate-1:
  quorate-2:
  quorate-3:
