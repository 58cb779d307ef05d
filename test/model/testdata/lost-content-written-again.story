# Content that is written again after its drives were lost is readable, and heals a clone and a snapshot.
store name=single how=hot:2+1 keys=file
put door=rest path=/one/f size=700000 salt=1
copy door=rest path=/one/f to=/two/f
snapshot name=monday
wreck door=s3 name=a+b how=lose via=webdav
extract name=monday
