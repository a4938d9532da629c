/* Rust gets random numbers from this DLL of Windows 10, which Wine 8.0 lacks. For the tests alone. */
#include <windows.h>
#include <ntsecapi.h>

__declspec(dllexport) BOOL WINAPI ProcessPrng(BYTE *data, SIZE_T bytes) {
    return RtlGenRandom(data, (ULONG) bytes);
}
