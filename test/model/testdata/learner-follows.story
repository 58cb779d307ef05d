# A learner reads what was written at any node, across a failover, and takes the vote of a lost node.
store name=cluster
put door=s3 path=/one/f size=3000 salt=1
add-node how=learner
put door=rest path=/one/f size=90000 salt=2
put door=s3 path=/one/g size=700000 salt=3
failover how=move path=/one/f to=/one/h
put door=webdav path=/one/g size=100 salt=4
destroy how=complete n=0
put door=s3 path=/one/f size=5000 salt=5
