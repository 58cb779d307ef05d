# An attached disk stays in place, and a flush after a crash hides no lost write, in a store that is in a bucket.
store name=bucket
disk
put door=rest path=/one/e/f size=100 salt=1
disk-restart how=kill name=twice size=5000 salt=2
disk-restart how=kill name=flushed size=5000 salt=3
disk-restart how=stop size=5000 salt=4
disk-writers
move-locked door=mount1 path=/one/e/f
remove door=webdav path=/one/e/f
