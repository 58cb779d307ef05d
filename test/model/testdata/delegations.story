# What changes a file recalls its delegation, also one that was reclaimed: the client of NFSv4 reads from its memory until then.
store name=single keys=file
put door=rest path=/one/f size=5000 salt=1
create door=nfs4 path=/one/g size=300000 salt=2
put door=s3 path=/two/f size=70000 salt=3
recall door=mount1 path=/one/f size=100 salt=4 via=nfs4
recall door=remote1 path=/one/g size=100 salt=5 via=nfs4
snapshot name=monday
patch door=nfs4 path=/two/f size=100 salt=6
snapshot-restore name=monday via=nfs4
put door=rest path=/three/f size=100 salt=7 via=nfs4
punch door=nfs4 path=/one/g off=1000 size=100000 via=remote1
splice door=nfs4 path=/one/g to=/two/f off=500 via=mount1
lock-through-restart door=nfs4 path=/one/f how=kill via=9p
recall door=9p path=/three/f size=10 salt=8 n=1 via=nfs4
take-turns door=nfs4 path=/one/shared n=10 via=remote1
