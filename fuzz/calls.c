/* The function that libFuzzer calls for the target "calls": any calls of the C library, in any order. */
#include "../tests/c/any_calls.c"

int test_few, test_texts;

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count) {
    any_calls(bytes, count);
    return 0;
}
