# When the status says that the bucket survives the machine, its metadata knows the bucket's copies.
store name=cloud how=hot:2,cold:1 keys=file
put door=rest path=/one/f size=600000 salt=1
destroy name=machine how=complete
