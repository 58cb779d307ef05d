# What an fsync or a flush has acknowledged in a directory with ack=remote is in the bucket, also after rewrites.
store name=cloud how=hot:1,cold:1 keys=file
put door=rest path=/one/f size=600000 salt=1
ack-remote path=/one
fragment door=mount1 path=/one/f salt=2
defrag
flush-remote door=mount1 path=/one/g size=700000 salt=3
put door=s3 path=/one/h size=800000 salt=4
keep-only-bucket
