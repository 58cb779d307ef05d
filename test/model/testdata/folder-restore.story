# A folder is restored through the nodes of a cluster, and its neighbour keeps its later changes.
store name=cluster
put door=rest path=/one/f size=700000 salt=1
put door=rest path=/one/e/g size=1000 salt=2
put door=rest path=/one/h size=1000 salt=3
snapshot name=monday
put door=rest path=/one/f size=5000 salt=4
rename door=rest path=/one/e/g to=/one/g
remove door=rest path=/one/h
put door=rest path=/one/new size=1000 salt=5
put door=rest path=/two/f size=1000 salt=6
folder-restore path=/one name=monday via=s3
fsck
