//! Log levels, numbered as in syslog.

pub const CRITICAL: i32 = 2;
pub const ERROR: i32 = 3;
pub const WARNING: i32 = 4;
pub const INFO: i32 = 6;
pub const DEBUG: i32 = 7;
/// Not a level of syslog.
pub const TRACE: i32 = 8;
