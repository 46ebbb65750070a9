// Replaces RocksDB's util/crc32c.cc on x86-64. That file selects its instructions at compile time, so it is either slow
// or dies on a processor that lacks them, as the default processors of hypervisors do. Here it is compiled three times,
// and the processor selects. The headers come first, so that their inline functions use no newer instructions.
// RocksDB's LOG describes the first copy, and so always says that fast CRC32 is not supported.
#include <immintrin.h>

#include "util/crc32c.h"

#define Extend ExtendPortable
#include "util/crc32c.cc"
#undef Extend

#define PRAGMA(text) _Pragma(#text)
#ifdef __clang__
#define BEGIN_TARGET(features) PRAGMA(clang attribute push(__attribute__((target(features))), apply_to = function))
#define END_TARGET PRAGMA(clang attribute pop)
#else
#define BEGIN_TARGET(features) PRAGMA(GCC push_options) PRAGMA(GCC target(features))
#define END_TARGET PRAGMA(GCC pop_options)
#endif

BEGIN_TARGET("sse4.2")
#define __SSE4_2__ 1
#define crc32c crc32c_sse42
#include "util/crc32c.cc"
#undef crc32c
END_TARGET

BEGIN_TARGET("sse4.2,pclmul")
#define __SSE4_2__ 1
#define __PCLMUL__ 1
#define crc32c crc32c_pclmul
#include "util/crc32c.cc"
#undef crc32c
END_TARGET

uint32_t rocksdb::crc32c::Extend(uint32_t crc, const char* data, size_t size) {
  if (!__builtin_cpu_supports("sse4.2")) return ExtendPortable(crc, data, size);
  if (!__builtin_cpu_supports("pclmul")) return crc32c_sse42::Extend(crc, data, size);
  return crc32c_pclmul::Extend(crc, data, size);
}
