# Each node finds the null version at the end of a long history, while other nodes add and delete versions.
store name=cluster
version-put path=/versions/f size=100 salt=1
versioning
version-puts path=/versions/f size=100 salt=2 n=18
version-undo path=/versions/f via=rest
version-put path=/versions/f size=100 salt=3 via=s3
version-delete-oldest path=/versions/f
