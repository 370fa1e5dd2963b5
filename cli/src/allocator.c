/* jemalloc reads this symbol at startup: a background thread returns unused memory after 1 s.
 * It is written in C because exporting a symbol from Rust is unsafe code. */
const char *_rjem_malloc_conf = "background_thread:true,dirty_decay_ms:1000,muzzy_decay_ms:0";
