# The disks take the metadata while the bucket does not, so a recovery has the newest. Then the bucket catches up.
store name=cloud how=hot:1,cold:1 keys=file
put door=rest path=/one/f size=600000 salt=1
hold-metadata
put door=s3 path=/one/g size=700000 salt=2
rename door=rest path=/one/f to=/two/f
lose-machine
release-metadata
complete
keep-only-bucket
