// With `lockd dev --http 127.0.0.1:5190` in another terminal, or with LOCK_URLS set.

import { Client } from "lockservice";

const locks = new Client();
await locks.request("jobs/nightly", (lock) => {
  console.log(`acquired, with fencing token ${lock.token}`);
});
