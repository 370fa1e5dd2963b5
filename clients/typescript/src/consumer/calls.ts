/** Builds calls of the inbox's functions, and runs them in the consumer's own transactions. */
import { type Query, schemaOf, type Statement, withHint } from "../database";
import { discardConnection } from "../errors";
import * as mysql from "../mysql";
import { READ_COMMITTED, shortcuts, unchecked } from "../transaction";
import type { Settings } from "./options";
import { firstText } from "./rows";

/** A PostgreSQL type and a value. */
export type Argument = [type: string, value: string | Buffer | number | boolean | bigint | null];

export class Calls<Tx> {
  readonly isMySql: boolean;
  private readonly schema: string;

  constructor(readonly settings: Settings<Tx>) {
    this.isMySql = settings.database.dialect === "mysql";
    this.schema = schemaOf(settings).quoted;
  }

  async value(name: string, rest: Argument[]): Promise<string> {
    return firstText(await this.once(this.call(name, rest)));
  }

  /** Builds a call whose first argument is the consumer. `list` is PostgreSQL's select list. */
  call(name: string, rest: Argument[], list?: string): Statement {
    const all: Argument[] = [["text", this.settings.name], ...rest];
    if (this.isMySql) {
      const values = all.map(([, value]) => (typeof value === "boolean" ? Number(value) : value));
      return mysql.procedure(name, ...values);
    }
    const places = all.map(([type]) =>
      type === "bytea" ? "decode(\0::text, 'base64')" : `\0::text::${type}`,
    );
    const called = `${this.schema}.${name}(${places.join(", ")})`;
    return {
      strings: (list ? `select ${list} from ${called}` : `select ${called}::text as value`).split(
        "\0",
      ),
      values: all.map(([, value]) =>
        Buffer.isBuffer(value) ? value.toString("base64") : (value?.toString() ?? null),
      ),
    };
  }

  once(statement: Statement): Promise<unknown[]> {
    return this.transaction((query) => query(statement));
  }

  /** A connection on which one of these calls fails is not used again. */
  async transaction<T>(work: (query: Query) => Promise<T>): Promise<T> {
    const { database } = this.settings;
    const run = (tx: Tx): Promise<T> =>
      work((statement) => database.query(tx, statement)).catch((error: unknown) => {
        throw discardConnection(error);
      });
    try {
      return await (shortcuts(database).direct?.(this.isMySql, work) ??
        unchecked(database, run, { ...READ_COMMITTED, mayCommit: this.isMySql }));
    } catch (error) {
      throw withHint(error);
    }
  }
}
