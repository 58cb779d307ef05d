# A recipient gets no name of a shared file outside the share: by no link, move or restore.
store name=single keys=file listen=loopback
person-add user=anna
person-add user=ben
credential-add user=ben name=laptop how=computer
save by=anna door=rest path=/home/anna/d/e/f
share by=anna user=ben path=/home/anna/d how=write
hard-link by=ben door=rest path=/home/anna/d/e/f to=/home/ben/f
hard-link by=laptop door=remote1 path=/home/anna/d/e/f to=/home/ben/f
hard-link by=laptop door=remote1 path=/home/anna/d/e/f to=/home/anna/d/g
move by=ben door=rest path=/home/anna/d/g to=/home/ben/g
move by=ben door=webdav path=/home/anna/d/g to=/home/ben/g
move by=laptop door=remote1 path=/home/anna/d/e to=/home/ben/e
delete by=ben door=rest path=/home/anna/d/g
undelete by=ben path=/home/anna/d/g to=/home/ben/g
move by=ben door=rest path=/home/anna/d/e/f to=/home/ben/f
undelete by=ben path=/home/anna/d/g
undelete by=anna path=/home/anna/d/g
hard-link by=ben door=rest path=/home/ben/f to=/home/ben/g
move by=ben door=rest path=/home/ben/g to=/home/anna/d/g
