# One member on this machine only. For a cluster name all members here, each with its own name and
# addresses; every flag of `quorate --help` may stand here.
name: default
data-dir: /var/lib/quorate/member-data
listen-client-urls: http://127.0.0.1:2379
advertise-client-urls: http://127.0.0.1:2379
listen-peer-urls: http://127.0.0.1:2380
initial-advertise-peer-urls: http://127.0.0.1:2380
initial-cluster: default=http://127.0.0.1:2380
# Backs up every change within a second, to a folder on another machine's disk or to s3://BUCKET/PREFIX.
# backup-url: file:///srv/backup/quorate
