# As it is, this file starts one member, which only this machine can reach. Every flag of
# `quorate --help` may stand here.
data-dir: /var/lib/quorate/member-data
# For a cluster, give all machines these two settings before their first start.
# `quorate secret new` makes the file, which the user quorate must be able to read.
# join: a.example.test,b.example.test,c.example.test
# secret-file: /etc/quorate/quorate.secret
# Backs up every change within a second, to a folder on another machine's disk or to s3://BUCKET/PREFIX.
# backup-url: file:///srv/backup/quorate
