# An NFSv3 read gets JUKEBOX while the outage delays the recall of a delegation.
store name=cloud how=hot:3 keys=file
bucket-outage door=nfs4 how=reset via=nfs
bucket-outage door=nfs4 how=reset via=nfs
