# With one of three disks full, shards are not acknowledged without their parity.
store name=cluster keys=file
full-disk door=s3 how=hot:2+1
