#include "textflag.h"

// Go's assembler does not know SDOT, which adds the products of four pairs of signed bytes to each
// int32 of sum. Codes are below 128, so they are the same with and without a sign.
#define SDOT(codes, weights, sum) WORD $(0x4e809400 | codes<<16 | weights<<5 | sum)

// ROW adds the products of one row's four inputs with the weights of 16 columns.
#define ROW(codes, a, b, c, d) \
	SDOT(codes, 16, a) \
	SDOT(codes, 17, b) \
	SDOT(codes, 18, c) \
	SDOT(codes, 19, d)

// func productNEON(s *sums, x *byte, inputs int, weights *int8)
// Requires: NEON, asimddp
TEXT ·productNEON(SB), NOSPLIT, $0-32
	MOVD s+0(FP), R0
	MOVD x+8(FP), R1
	MOVD inputs+16(FP), R2
	MOVD weights+24(FP), R3
	MOVD $4, R4 // parts of 16 columns

part:
	MOVD R1, R5
	ADD  R2, R5, R6
	ADD  R2, R6, R7
	ADD  R2, R7, R8
	MOVD R3, R9
	MOVD R2, R10
	VEOR V0.B16, V0.B16, V0.B16
	VEOR V1.B16, V1.B16, V1.B16
	VEOR V2.B16, V2.B16, V2.B16
	VEOR V3.B16, V3.B16, V3.B16
	VEOR V4.B16, V4.B16, V4.B16
	VEOR V5.B16, V5.B16, V5.B16
	VEOR V6.B16, V6.B16, V6.B16
	VEOR V7.B16, V7.B16, V7.B16
	VEOR V8.B16, V8.B16, V8.B16
	VEOR V9.B16, V9.B16, V9.B16
	VEOR V10.B16, V10.B16, V10.B16
	VEOR V11.B16, V11.B16, V11.B16
	VEOR V12.B16, V12.B16, V12.B16
	VEOR V13.B16, V13.B16, V13.B16
	VEOR V14.B16, V14.B16, V14.B16
	VEOR V15.B16, V15.B16, V15.B16

inputs:
	VLD1    (R9), [V16.B16, V17.B16, V18.B16, V19.B16]
	VLD1R.P 4(R5), [V20.S4]
	VLD1R.P 4(R6), [V21.S4]
	VLD1R.P 4(R7), [V22.S4]
	VLD1R.P 4(R8), [V23.S4]
	ADD     $256, R9
	ROW(20, 0, 1, 2, 3)
	ROW(21, 4, 5, 6, 7)
	ROW(22, 8, 9, 10, 11)
	ROW(23, 12, 13, 14, 15)
	SUBS    $4, R10
	BNE     inputs

	MOVD R0, R11
	VST1 [V0.S4, V1.S4, V2.S4, V3.S4], (R11)
	ADD  $256, R11
	VST1 [V4.S4, V5.S4, V6.S4, V7.S4], (R11)
	ADD  $256, R11
	VST1 [V8.S4, V9.S4, V10.S4, V11.S4], (R11)
	ADD  $256, R11
	VST1 [V12.S4, V13.S4, V14.S4, V15.S4], (R11)
	ADD  $64, R0
	ADD  $64, R3
	SUBS $1, R4
	BNE  part
	RET
