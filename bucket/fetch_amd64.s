//go:build !purego

#include "go_asm.h"
#include "textflag.h"

// The assembler has no name for PREFETCHW.
#define PREFETCHW_AX BYTE $0x0F; BYTE $0x0D; BYTE $0x08

// RECORD_AX prefetches the record at AX with the first 24 bytes of its key. These are mostly in two cache lines.
#define RECORD_AX PREFETCHW_AX; PREFETCHT0 (record__size+23)(AX)

// func fetch(from *guide, tag uint32)
TEXT ·fetch(SB), NOSPLIT, $0-12
	MOVQ  from+0(FP), SI
	TESTQ SI, SI
	JZ    done
	MOVL  tag+8(FP), AX

	// the entry at startOf(tag, size)
	MOVQ  guide_size(SI), DX
	IMULQ AX, DX
	SHRQ  $32, DX
	MOVQ  guide_index(SI), DI
	MOVQ  (DI)(DX*8), BX
	CMPL  BX, AX
	JEQ   found

	// the next entry
	INCQ DX
	CMPQ DX, guide_size(SI)
	JEQ  done
	MOVQ (DI)(DX*8), BX
	CMPL BX, AX
	JNE  done

found:
	// the record at entry.at
	SHRQ $32, BX
	MOVQ guide_log(SI), DI
	LEAQ (DI)(BX*8), AX
	RECORD_AX

done:
	RET

// func fetchEntry(from *guide, tag uint32)
TEXT ·fetchEntry(SB), NOSPLIT, $0-12
	MOVQ       from+0(FP), SI
	MOVL       tag+8(FP), AX
	IMULQ      guide_size(SI), AX
	SHRQ       $32, AX
	MOVQ       guide_index(SI), DI
	PREFETCHT0 (DI)(AX*8)
	RET

// func fetchRecord(r *record)
TEXT ·fetchRecord(SB), NOSPLIT, $0-8
	MOVQ r+0(FP), AX
	RECORD_AX
	RET

// func fetchList(l *places)
TEXT ·fetchList(SB), NOSPLIT, $0-8
	MOVQ  l+0(FP), AX
	MOVQ  (AX), AX
	TESTQ AX, AX
	JZ    done
	PREFETCHW_AX

done:
	RET

// func fetchLine(at unsafe.Pointer)
TEXT ·fetchLine(SB), NOSPLIT, $0-8
	MOVQ at+0(FP), AX
	PREFETCHW_AX
	RET
