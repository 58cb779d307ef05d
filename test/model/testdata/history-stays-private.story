# The trash and snapshots are for those who could reach them then, wherever their folder moves.
store name=single keys=file listen=loopback
person-add user=anna
person-add user=ben
save by=anna door=rest path=/home/anna/shared/f
save by=anna door=rest path=/home/anna/trip/f
save by=anna door=rest path=/home/anna/trip/private
share by=anna user=ben path=/home/anna/shared how=write
scene-snapshot name=monday
delete by=anna door=rest path=/home/anna/trip/private
move by=anna door=rest path=/home/anna/trip to=/home/anna/shared/trip
undelete by=ben path=/home/anna/shared/trip/private
delete by=ben door=webdav path=/home/anna/shared/trip
undelete by=ben path=/home/anna/shared/trip
move by=ben door=rest path=/home/anna/shared/trip to=/home/ben/trip
undelete by=ben path=/home/ben/trip/private
# The shared folder takes the path that a private one has in the snapshot.
move by=anna door=rest path=/home/anna/shared to=/home/anna/trip
