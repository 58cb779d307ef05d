# A copy that shares content gets the copies of its new directory.
store name=single how=hot:3 keys=file
policy path=/two/e name=hot:1:evictable,cold:1
put door=rest path=/one/e/f size=600000 salt=2 via=webdav
copy door=s3 path=/one/e/f to=/two/e/g via=webdav
complete
