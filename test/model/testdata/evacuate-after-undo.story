# An evacuation must end although the drive has quarantined data from an undo.
store name=single how=hot:3 keys=file
create door=9p path=/one/d/deep/f size=600000 salt=57 via=webdav
rename door=nfs path=/one/d/deep/f to=/three/e/g how=held via=s3
restart how=stop n=8
rename door=mount2 path=/three/e/g to=/two/d/g how=held via=cli
truncate door=mount2 path=/two/d/g via=cli
undo-rollback how=stop n=11
patch door=mount1 path=/one/newer how=keep-mtime size=1 salt=993 via=cli
put door=s3 path=/one/newer salt=602 via=9p
evacuate door=s3 name=b
