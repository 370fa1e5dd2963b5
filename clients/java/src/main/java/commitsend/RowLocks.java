package commitsend;

/** When a call locks the rows of changed JPA entities, so that its message follows their update. */
enum RowLocks {
  /** Only if the message cannot wait for the commit. */
  WHERE_NEEDED,
  ALWAYS,
  NEVER
}
