create trigger outbox_keep_unsent before delete on outbox_message
when not exists (select 1 from outbox_store where is_pruning) and (
     old.seq > (select max(coalesce(p.cursor, 0)) from outbox_destination t
                  left join outbox_progress p on p.destination = t.name)
  or exists (
     select 1 from outbox_destination t
       left join outbox_progress p on p.destination = t.name
       left join outbox_delivery d on d.destination = t.name and d.seq = old.seq
       left join outbox_parked_key k on k.destination = t.name and k.topic = old.topic and k.key = old.key
      where d.state not in ('discarded', 'expired')
         or d.seq is null and (old.seq > coalesce(p.cursor, 0) or k.from_seq <= old.seq)
            and exists (select 1 from outbox_route r
                         where r.destination = t.name and old.seq >= r.from_seq
                           and (r.to_seq is null or old.seq <= r.to_seq) and old.topic glob r.pattern))
  or exists (
     select 1 from outbox_request r cross join json_each(r.seqs) j
      where r.action = 'resend' and instr(r.seqs, old.seq) and j.value = old.seq))
begin
    select raise(abort, 'rejected: a message is not sent yet. Hint: leave the clean-up to the relay, or run `outbox protect --remove` to lose it');
end
