//go:build !purego

#include "textflag.h"

// MD5 (RFC 1321) of eight streams, one in each 32-bit lane of the AVX2 registers.
// Y0 to Y3 are the words A to D, Y4 to Y7 their values before the block, Y15 is all
// ones. The stack holds the block's sixteen words, 32 bytes each.

// LOAD transposes words 4*g to 4*g+3 of all streams onto the stack.
#define LOAD(g) \
	VMOVDQU     (16*g)(AX)(DX*1), X8;            \
	VMOVDQU     (16*g)(BX)(DX*1), X9;            \
	VMOVDQU     (16*g)(R8)(DX*1), X10;           \
	VMOVDQU     (16*g)(R9)(DX*1), X11;           \
	VINSERTI128 $1, (16*g)(R10)(DX*1), Y8, Y8;   \
	VINSERTI128 $1, (16*g)(R11)(DX*1), Y9, Y9;   \
	VINSERTI128 $1, (16*g)(R12)(DX*1), Y10, Y10; \
	VINSERTI128 $1, (16*g)(R13)(DX*1), Y11, Y11; \
	VPUNPCKLDQ  Y9, Y8, Y12;                     \
	VPUNPCKHDQ  Y9, Y8, Y8;                      \
	VPUNPCKLDQ  Y11, Y10, Y9;                    \
	VPUNPCKHDQ  Y11, Y10, Y10;                   \
	VPUNPCKLQDQ Y9, Y12, Y11;                    \
	VPUNPCKHQDQ Y9, Y12, Y12;                    \
	VPUNPCKLQDQ Y10, Y8, Y9;                     \
	VPUNPCKHQDQ Y10, Y8, Y8;                     \
	VMOVDQU     Y11, (128*g)(SI);                \
	VMOVDQU     Y12, (128*g+32)(SI);             \
	VMOVDQU     Y9, (128*g+64)(SI);              \
	VMOVDQU     Y8, (128*g+96)(SI)

// BEGIN adds the constant of step i and word w to a.
#define BEGIN(a, i, w) \
	VPBROADCASTD sines<>+(4*i)(SB), Y13; \
	VPADDD       (32*w)(SI), Y13, Y13;   \
	VPADDD       Y13, a, a

// FINISH sets a to b + (a + Y14 rotated left by s).
#define FINISH(a, b, s) \
	VPADDD Y14, a, a;        \
	VPSLLD $s, a, Y14;       \
	VPSRLD $(32-s), a, a;    \
	VPOR   Y14, a, a;        \
	VPADDD b, a, a

// The four kinds of step. Each uses b, the result of the step before, as late as it can.
#define STEPF(a, b, c, d, i, w, s) \
	BEGIN(a, i, w);      \
	VPXOR c, d, Y14;     \
	VPAND b, Y14, Y14;   \
	VPXOR d, Y14, Y14;   \
	FINISH(a, b, s)

#define STEPG(a, b, c, d, i, w, s) \
	BEGIN(a, i, w);      \
	VPANDN c, d, Y14;    \
	VPADDD Y14, a, a;    \
	VPAND  b, d, Y14;    \
	FINISH(a, b, s)

#define STEPH(a, b, c, d, i, w, s) \
	BEGIN(a, i, w);      \
	VPXOR c, d, Y14;     \
	VPXOR b, Y14, Y14;   \
	FINISH(a, b, s)

#define STEPI(a, b, c, d, i, w, s) \
	BEGIN(a, i, w);      \
	VPXOR Y15, d, Y14;   \
	VPOR  b, Y14, Y14;   \
	VPXOR c, Y14, Y14;   \
	FINISH(a, b, s)

// func blocksAVX2(state *[4][8]uint32, data *[8]*byte, n int)
TEXT ·blocksAVX2(SB), 0, $544-24
	MOVQ state+0(FP), DI
	MOVQ data+8(FP), SI
	MOVQ n+16(FP), CX
#include "blocks_amd64.h"
	RET

// AVX-512 has one instruction for any function of three words, and one to rotate. A step then waits for four
// instructions instead of five or six. table is the function's truth table, indexed by the bits of d, c and b.
#define STEP(table, a, b, c, d, i, w, s) \
	BEGIN(a, i, w);               \
	VMOVDQA    d, Y14;            \
	VPTERNLOGD $table, b, c, Y14; \
	VPADDD     Y14, a, a;         \
	VPROLD     $s, a, a;          \
	VPADDD     b, a, a

#undef STEPF
#define STEPF(a, b, c, d, i, w, s) STEP(0xd8, a, b, c, d, i, w, s)
#undef STEPG
#define STEPG(a, b, c, d, i, w, s) STEP(0xac, a, b, c, d, i, w, s)
#undef STEPH
#define STEPH(a, b, c, d, i, w, s) STEP(0x96, a, b, c, d, i, w, s)
#undef STEPI
#define STEPI(a, b, c, d, i, w, s) STEP(0x63, a, b, c, d, i, w, s)

// func blocksAVX512(state *[4][8]uint32, data *[8]*byte, n int)
TEXT ·blocksAVX512(SB), 0, $544-24
	MOVQ state+0(FP), DI
	MOVQ data+8(FP), SI
	MOVQ n+16(FP), CX
#include "blocks_amd64.h"
	RET

// The table T of RFC 1321, 3.4.
DATA sines<>+0(SB)/8, $0xe8c7b756d76aa478
DATA sines<>+8(SB)/8, $0xc1bdceee242070db
DATA sines<>+16(SB)/8, $0x4787c62af57c0faf
DATA sines<>+24(SB)/8, $0xfd469501a8304613
DATA sines<>+32(SB)/8, $0x8b44f7af698098d8
DATA sines<>+40(SB)/8, $0x895cd7beffff5bb1
DATA sines<>+48(SB)/8, $0xfd9871936b901122
DATA sines<>+56(SB)/8, $0x49b40821a679438e
DATA sines<>+64(SB)/8, $0xc040b340f61e2562
DATA sines<>+72(SB)/8, $0xe9b6c7aa265e5a51
DATA sines<>+80(SB)/8, $0x02441453d62f105d
DATA sines<>+88(SB)/8, $0xe7d3fbc8d8a1e681
DATA sines<>+96(SB)/8, $0xc33707d621e1cde6
DATA sines<>+104(SB)/8, $0x455a14edf4d50d87
DATA sines<>+112(SB)/8, $0xfcefa3f8a9e3e905
DATA sines<>+120(SB)/8, $0x8d2a4c8a676f02d9
DATA sines<>+128(SB)/8, $0x8771f681fffa3942
DATA sines<>+136(SB)/8, $0xfde5380c6d9d6122
DATA sines<>+144(SB)/8, $0x4bdecfa9a4beea44
DATA sines<>+152(SB)/8, $0xbebfbc70f6bb4b60
DATA sines<>+160(SB)/8, $0xeaa127fa289b7ec6
DATA sines<>+168(SB)/8, $0x04881d05d4ef3085
DATA sines<>+176(SB)/8, $0xe6db99e5d9d4d039
DATA sines<>+184(SB)/8, $0xc4ac56651fa27cf8
DATA sines<>+192(SB)/8, $0x432aff97f4292244
DATA sines<>+200(SB)/8, $0xfc93a039ab9423a7
DATA sines<>+208(SB)/8, $0x8f0ccc92655b59c3
DATA sines<>+216(SB)/8, $0x85845dd1ffeff47d
DATA sines<>+224(SB)/8, $0xfe2ce6e06fa87e4f
DATA sines<>+232(SB)/8, $0x4e0811a1a3014314
DATA sines<>+240(SB)/8, $0xbd3af235f7537e82
DATA sines<>+248(SB)/8, $0xeb86d3912ad7d2bb
GLOBL sines<>(SB), RODATA|NOPTR, $256
