const { execFileSync } = require("node:child_process");

/**
 * Runs statements, and returns their output. The rows stay in the log, as those of a program that is killed at each stop.
 * @param {string} sql
 * @returns {string}
 */
module.exports = (sql) =>
  execFileSync("/usr/bin/sqlite3", ["apps/api/data/app.db", ".dbconfig no_ckpt_on_close on", ".timeout 5000", sql], {
    encoding: "utf8",
  });
