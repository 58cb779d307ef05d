# A recipient's link ends for good with the share, the right to write or the membership that allowed it.
store name=single keys=file listen=loopback
person-add user=anna
person-add user=ben
save by=anna door=rest path=/home/anna/d/e/f
share by=anna user=ben path=/home/anna/d how=write
publish by=ben name=file path=/home/anna/d/e/f
publish by=ben name=inbox path=/home/anna/d how=upload
share by=anna user=ben path=/home/anna/d how=read
share by=anna user=ben path=/home/anna/d how=write
move by=ben door=rest path=/home/anna/d/e to=/home/ben/e
move by=ben door=rest path=/home/ben/e to=/home/anna/d/e
credential-add user=ben name=laptop how=computer
hold-lock by=laptop path=/home/anna/d/e/f
unshare by=anna user=ben path=/home/anna/d
share by=anna user=ben path=/home/anna/d how=read
save door=rest path=/team/f
person-set user=ben how=join
share user=family path=/team how=read
publish by=ben name=team path=/team
person-set user=ben how=leave
person-set user=ben how=join
