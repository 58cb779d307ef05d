# A share whose folder was moved out of its sharer's reach is reported under its old path when it ends.
store name=small keys=file listen=loopback
person-add user=anna
person-add user=dora how=admin
person-add user=ben
save by=ben door=webdav path=/home/ben/e/f
credential-add by=ben user=ben name=computer7 how=computer
credential-add by=computer7 user=ben name=app-all8 how=app-all
share by=dora user=anna path=/team how=read
share by=app-all8 user=everybody path=/home/ben/e how=write
move by=dora door=rest path=/home/ben/e to=/team/d
unshare user=anna path=/team
credential-set by=ben name=app-all8 how=revoke
