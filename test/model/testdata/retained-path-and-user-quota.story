# A retained file keeps its path, and an owner's quota holds for whoever writes the file.
store name=single how=hot:2 keys=file
put door=rest path=/one/d/f size=5000 salt=1
user-quota door=nfs path=/one/d/f via=s3
user-quota door=remote1 path=/one/d/f via=rest
retention path=/one/d/f how=governance
rename-dir door=webdav path=/one/d to=/two/d via=mount1
rename-dir door=mount1 path=/one/d to=/one/e via=rest
put-below path=/one/d/f via=9p
fsck
