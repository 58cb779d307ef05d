# A duplicate does not depend on drives that are unplugged.
store name=single how=hot:2+1 keys=file
put door=rest path=/one/f size=700000 salt=1
outage door=mount1 name=a+b
