# After the outage, the file's record names a new segment. A drill must not count on the old one, which waits for its deletion.
store name=single how=hot:1 keys=file
put door=rest path=/one/f size=1500000 salt=1
put door=rest path=/one/g size=1500000 salt=2
put door=rest path=/two/f size=1500000 salt=3
outage door=rest name=a+b
wreck door=rest name=c via=rest
