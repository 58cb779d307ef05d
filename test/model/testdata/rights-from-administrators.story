# What an administrator or a token made for others lasts no longer than their rights. A new person of an old name gets no history.
store name=single keys=file listen=loopback
person-add user=dora how=admin
person-add user=ben
save door=rest path=/team/f
credential-add by=dora user=dora name=tablet how=app
credential-add by=tablet user=ben name=refused how=app
credential-add by=dora user=ben name=phone how=app-all
share by=dora user=ben path=/team how=write
publish by=phone name=his path=/team/f
person-set user=dora how=demote
person-set user=dora how=promote
credential-add name=script how=token
credential-add by=script user=ben name=laptop how=computer
publish by=script name=scripts path=/team
credential-set name=script how=revoke
person-set user=dora how=delete
save by=ben door=webdav path=/home/ben/f
scene-snapshot name=monday
delete by=ben door=rest path=/home/ben/f
person-set user=ben how=delete
person-add user=ben
