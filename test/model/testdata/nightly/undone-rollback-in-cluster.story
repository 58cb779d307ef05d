# An undo brings back what a rollback of three nodes has dropped, and what was destroyed and collected after it.
store name=cluster how=hot:2
put door=rest path=/one/d/f size=600000 salt=1 via=s3
put door=rest path=/two/g size=100 salt=2 via=s3
undo-cluster-rollback how=kill
