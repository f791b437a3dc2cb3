const fs = require("node:fs");
const database = require("./database");

const done = database("create table if not exists migrations (name); select name from migrations");
for (const name of fs.readdirSync("migrations").sort()) {
  if (done.includes(name)) continue;
  database(`begin; ${fs.readFileSync(`migrations/${name}`)} insert into migrations values ('${name}'); commit`);
}
