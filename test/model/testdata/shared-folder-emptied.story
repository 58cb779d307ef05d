# A share outlasts the last file of its folder, also if S3 deletes that.
store name=single keys=file listen=loopback
person-add user=anna
person-add user=ben
credential-add user=anna name=hers how=key
credential-add user=ben name=his how=key
save by=anna door=rest path=/home/anna/d/f
share by=anna user=ben path=/home/anna/d how=write
delete by=his door=s3 path=/home/anna/d/f
save by=his door=s3 path=/home/anna/d/f
delete by=hers door=s3 path=/home/anna/d/f
save by=his door=s3 path=/home/anna/d/f
