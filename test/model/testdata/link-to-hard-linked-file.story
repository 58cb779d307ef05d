# A link does not follow its file into somebody else's private folder, also if the file has two names there.
store name=single keys=file listen=loopback
person-add user=anna
save door=rest path=/team/f
share user=anna path=/team how=write
publish name=file path=/team/f
move by=anna door=rest path=/team/f to=/home/anna/f
hard-link by=anna door=rest path=/home/anna/f to=/home/anna/g
