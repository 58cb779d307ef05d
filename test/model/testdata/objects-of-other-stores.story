# A new leader carries out MinIO's rule that keeps one old version. Odd keys and large metadata
# pass a node before and after the change of leader, so at least once one that does not lead.
store name=cluster
put door=rest path=/one/f size=100 salt=1
foreign-objects
versioning
version-put path=/versions/f size=100 salt=1 via=rest
version-put path=/versions/f size=100 salt=2 via=rest
version-put door=rest path=/versions/f size=100 salt=3 via=s3
version-put path=/versions/f size=100 salt=4 via=rest
version-limit via=rest
foreign-objects
