# S3 writes that a node sends without a lookup keep versions, and are whole for every reader.
store name=cluster keys=file
versioning
put door=s3 path=/versions/f size=100 salt=1 via=rest
put door=s3 path=/versions/f size=1500000 salt=2 via=webdav
put door=s3 path=/versions/f size=5000 salt=3 via=rest
remove door=s3 path=/versions/f via=rest
put door=s3 path=/versions/f size=300000 salt=4 via=rest
overwrite door=s3 size=300 salt=5 n=20 via=rest
overwrite door=s3 size=700000 salt=6 n=6 via=s3
