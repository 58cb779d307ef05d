# A migration is repeated on each node in turn. It removes only what it brought, and a snapshot keeps that.
store name=cluster
put door=rest path=/one/mine size=100 salt=1
migrate path=/one/small size=100 salt=2 via=s3
snapshot name=first
migrate path=/one/large size=600000 salt=3 via=rest
migrate path=/one/large size=500000 salt=4 via=s3
migrate path=/one/last size=0 salt=5 via=rest
