create table shop_upload (name primary key, digest);
