# A mount that has cached both names of a file keeps the one that stays within its user's reach.
store name=single keys=file listen=loopback
person-add user=ben
person-add user=anna
save by=ben door=rest path=/home/ben/e/f
save by=anna door=webdav path=/home/anna/e/f
move door=rest path=/home/ben/e/f to=/team/g
hard-link door=rest path=/team/g to=/team/f
share user=everybody path=/team how=write
credential-add by=ben user=ben name=computer1 how=computer
move door=rest path=/team/g to=/home/anna/e/g
