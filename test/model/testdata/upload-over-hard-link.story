# An upload replaces one name, however small it is: the other hard links keep their content.
store name=single how=hot:2 keys=file
put door=rest path=/one/f size=5000 salt=1
link door=rest path=/one/f to=/two/f
link door=rest path=/one/f to=/two/g
link door=rest path=/one/f to=/three/f
put door=rest path=/one/f size=100 salt=2 via=nfs
put door=webdav path=/two/f size=100 salt=3 via=nfs
put door=s3 path=/two/g size=100 salt=4 via=nfs
