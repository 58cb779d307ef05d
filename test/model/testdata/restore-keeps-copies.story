# A restore brings back older files, and keeps the copies that were asked for since.
store name=cluster how=hot:2 keys=file
policy path=/ name=hot:1
policy path=/two name=hot:3
put door=rest path=/two/f size=70000 salt=1 via=s3
snapshot name=monday
policy path=/ name=hot:2
policy path=/two name=hot:1
put door=rest path=/two/f size=70000 salt=2 via=s3
snapshot-restore name=monday via=s3
complete
