# Every door keeps the version that it replaces, renames or deletes, also for a user who may destroy none.
store name=single how=hot:2 keys=file
versioning
grant path=/versions
version-put path=/versions/f size=100 salt=1 via=rest
user-put door=webdav path=/versions/f size=5000 salt=2 via=nfs
patch door=rest path=/versions/f size=100 salt=3 via=s3
user-create door=remote1 path=/versions/f size=100 salt=4 via=webdav
patch door=nfs path=/versions/f size=100 salt=5 via=s3
put door=rest path=/versions/g size=70000 salt=6 via=9p
snapshot name=monday
rename door=9p path=/versions/g to=/versions/f via=s3
user-remove door=webdav path=/versions/f via=mount1
snapshot-restore name=monday via=s3
remove door=mount1 path=/versions/g via=rest
