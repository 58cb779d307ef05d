# A file that another door puts over a versioned object does not repeat a version id.
store name=single how=hot:2 keys=file
version-put path=/versions/f size=100 salt=1 via=nfs
versioning
version-put path=/versions/f size=100 salt=3 via=rest
create door=9p path=/two/d/f size=300000 salt=1 via=rest
rename door=9p path=/two/d/f to=/versions/f how=held via=nfs
