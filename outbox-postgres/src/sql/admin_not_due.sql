-- Caller: not_due. Locks: none. Index: message_pkey and kept_pkey over the range.
-- $1 and $2 the range of seqs, both ends included: those of its messages that are not due yet.
select array(select seq from {schema}.message where seq between $1 and $2 and deliver_after > now()
             union all
             select seq from {schema}.kept where seq between $1 and $2 and deliver_after > now())
