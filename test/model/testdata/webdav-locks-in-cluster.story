# The same at the nodes of a cluster, and after a failover.
store name=cluster
dav-lock door=nfs4 path=/one/c
dav-lock door=9p path=/one/d
dav-lock door=remote1 path=/one/e how=kill
