# A share follows its folder, but not into another person's private folder, and never passes to a new folder.
store name=single keys=file listen=loopback
person-add user=anna
person-add user=ben
credential-add user=ben name=laptop how=computer
save by=anna door=rest path=/home/anna/d/e/f
share by=anna user=ben path=/home/anna/d/e how=write
hold-lock by=laptop path=/home/anna/d/e/f
save by=anna door=webdav path=/home/anna/d/e/f
save by=anna door=webdav path=/home/anna/d/e/f how=aside
move by=anna door=webdav path=/home/anna/d/e/f to=/home/anna/d/e/h
move by=anna door=rest path=/home/anna/d to=/home/anna/x
save by=anna door=rest path=/home/anna/d/e/f
move door=rest path=/home/anna/x/e to=/team/e
share user=everybody path=/team/e how=read
publish name=folder path=/team/e
move door=rest path=/team/e to=/home/anna/e
delete by=anna door=rest path=/home/anna/e
save by=ben door=rest path=/home/anna/e/g
undelete by=anna path=/home/anna/e
