# A member's share gives nothing outside their private folder, and an administrator can take it back there.
store name=single keys=file listen=loopback
person-add user=anna
person-add user=ben
save by=anna door=rest path=/home/anna/d/f
share by=anna user=ben path=/home/anna/d how=read
move door=rest path=/home/anna/d to=/team/d
unshare user=ben path=/team/d
move door=rest path=/team/d to=/home/anna/d
