# A cluster that was recovered from its kit keeps its keyring when it gets voters again.
store name=cluster how=hot:3
put door=rest path=/one/f size=700000 salt=1
recover door=rest how=kit n=1
