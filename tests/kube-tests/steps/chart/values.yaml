title: Shop
image: tools:1
password: hunter2
