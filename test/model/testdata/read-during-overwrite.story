# A download or a copy of a file that is being replaced has one version of it.
store name=single how=hot:1 keys=file
overtake door=rest via=webdav
overtake door=webdav how=link via=rest
overwrite door=rest size=200000 salt=1 n=50 via=webdav
overwrite door=webdav how=range off=1000 size=300000 salt=2 n=20 via=rest
overwrite door=rest how=archive size=300000 salt=2 n=20 via=rest
overwrite door=rest how=link size=300000 salt=2 n=20 via=rest
overwrite door=s3 how=copy size=300 salt=1 n=50 via=s3
