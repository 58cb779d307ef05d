# A link follows its file through renames and each kind of save, but shows no new file after a deletion.
store name=single keys=file listen=loopback
person-add user=anna
credential-add user=anna name=laptop how=computer
save by=anna door=rest path=/home/anna/f
publish by=anna name=file path=/home/anna/f
save by=anna door=rest path=/home/anna/f
save by=anna door=rest path=/home/anna/f how=streamed
save by=anna door=webdav path=/home/anna/f how=streamed
save by=laptop door=s3 path=/home/anna/f
save by=laptop door=remote1 path=/home/anna/f how=aside
move by=anna door=webdav path=/home/anna/f to=/home/anna/g
save by=anna door=rest path=/home/anna/f
move by=laptop door=remote1 path=/home/anna/f to=/home/anna/g
scene-restart how=kill
delete by=anna door=rest path=/home/anna/g
save by=anna door=rest path=/home/anna/g
save door=rest path=/docs/f
publish name=versioned path=/docs/f
save door=rest path=/docs/f
delete door=rest path=/docs/f
save door=rest path=/docs/f
