# A write that a quota refuses leaves nothing in the mount's cache.
store name=single how=hot:3 keys=file
create door=mount1 path=/quota/f how=sync size=300000 salt=802
quota size=500000
patch door=mount1 path=/quota/f off=8326 size=600000 salt=1
read-all door=mount1
