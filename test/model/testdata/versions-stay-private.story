# S3 versions stay at their keys, and are for those who could read there when they were superseded.
store name=single keys=file listen=loopback
person-add user=ben
credential-add user=ben name=key how=key
save door=rest path=/docs/private/f
save door=rest path=/docs/private/f
save door=rest path=/docs/shared/f
share user=ben path=/docs/shared how=write
publish by=ben name=file path=/docs/shared/f
save by=key door=s3 path=/docs/shared/f
move door=rest path=/docs/private to=/docs/old
move door=rest path=/docs/shared to=/docs/private
move by=ben door=webdav path=/docs/private/f to=/docs/private/g
share user=ben path=/docs how=read
