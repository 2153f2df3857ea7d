import { DAMAGED_CHECKPOINT_NOTICE } from '../../island/trainer/checkpoint.ts';
import { PRECISION_NOTICE, UNQUANTIZED_NOTICE } from '../../island/trainer/notices.ts';
import { FALLBACK_NOTICE } from '../../ml/pytorch/engine-choice.ts';

const NOTICES = [FALLBACK_NOTICE, DAMAGED_CHECKPOINT_NOTICE, PRECISION_NOTICE, UNQUANTIZED_NOTICE];

/** Whether a line of an island's log must reach the user, although the island is quiet or runs in the background. */
export const isIslandNotice = (line: string): boolean => NOTICES.some((notice) => line.includes(notice));
