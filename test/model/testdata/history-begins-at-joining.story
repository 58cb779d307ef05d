# A new member of a group does not see the earlier history of its shared folders.
store name=single keys=file listen=loopback
person-add user=dora how=admin
person-add user=ben
person-add user=anna
save by=dora door=rest path=/team/d/f
save by=ben door=webdav path=/home/ben/e/f
share user=family path=/team/d how=write
scene-snapshot name=monday
person-set user=anna how=join
scene-snapshot name=tuesday
