# A disk and a NAS that only keep recent files may both be lost, and the kit brings everything back.
store name=cloud how=hot:1,cold:1 keys=file
put door=rest path=/one/f size=600000 salt=1
add-drive name=warm
policy path=/ name=hot:1:evictable,warm:1:evictable,cold:1
put door=rest path=/two/f size=2000000 salt=2 via=webdav
complete
evict
restart how=kill
put door=s3 path=/two/g size=600000 salt=3 via=rest
complete
destroy name=machine how=complete
