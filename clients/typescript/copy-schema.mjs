// Puts the generated schema scripts beside the compiled code, where `migrate` reads them.
import { copyFileSync } from "node:fs";

for (const name of ["schema.sql", "schema.mysql.sql"]) {
  copyFileSync(new URL(`../${name}`, import.meta.url), new URL(`dist/${name}`, import.meta.url));
}
