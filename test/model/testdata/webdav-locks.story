# A WebDAV lock and the lock of any other door exclude each other, also after a restart.
store name=single how=hot:3 keys=file
dav-lock door=mount1 path=/one/a
dav-lock door=nfs4 path=/one/c
dav-lock door=9p path=/one/d
dav-lock door=remote1 path=/one/e how=kill
