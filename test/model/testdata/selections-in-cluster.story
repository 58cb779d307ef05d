# The Files page copies, moves, deletes and downloads at every node and in a further group, within quotas, retention and
# versions. A link to a file follows uploads in both groups, and is never missing.
store name=cluster how=hot:2 keys=file
put door=rest path=/one/d/f size=5000 salt=1
put door=rest path=/two/g size=600000 salt=2
copy door=rest how=selection path=/two/g to=/one/d/g via=s3
rename door=rest how=selection path=/one/d/f to=/two/g via=webdav
rename-dir door=rest how=selection path=/one/d to=/two/d via=s3
quota size=50000
copy door=rest how=selection path=/two/d/g to=/quota/g via=rest
rename door=rest how=selection path=/two/d/g to=/quota/g via=rest
remove door=rest how=selection path=/two/d/g via=webdav
overwrite door=rest via=rest how=selection size=5000 n=10
overwrite door=rest via=rest how=file-link size=5000 n=20
overwrite door=webdav via=rest how=file-link size=300000 n=3
put door=rest path=/one/f size=100 salt=3
retention path=/two/g how=governance
remove door=rest how=selection path=/two/g via=s3
rename door=rest how=selection path=/one/f to=/two/g via=s3
versioning
copy door=rest how=selection path=/two/g to=/versions/f via=s3
rename door=rest how=selection path=/one/f to=/versions/f via=s3
remove door=rest how=selection path=/versions/f via=s3
group-add
volume-create name=second
put volume=second door=rest path=/one/d/f size=5000 salt=1
put volume=second door=rest path=/two/g size=600000 salt=2
copy volume=second door=rest how=selection path=/two/g to=/one/d/g via=s3
rename volume=second door=rest how=selection path=/one/d/f to=/two/g via=webdav
rename-dir volume=second door=rest how=selection path=/one/d to=/two/d via=s3
quota volume=second size=50000
copy volume=second door=rest how=selection path=/two/d/g to=/quota/g via=rest
rename volume=second door=rest how=selection path=/two/d/g to=/quota/g via=rest
remove volume=second door=rest how=selection path=/two/d/g via=webdav
volume-overwrite volume=second door=rest via=rest how=selection size=5000 n=10
volume-overwrite volume=second door=rest via=rest how=file-link size=5000 n=20
volume-overwrite volume=second door=webdav via=rest how=file-link size=300000 n=3
