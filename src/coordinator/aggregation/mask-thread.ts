import { addMasks, type Mask } from '../../exchange/privacy/secure-sum/masks.ts';
import { answerCalls } from '../../util/remote-calls.ts';
import { callerPort } from '../../util/threads.ts';

/** A worker thread that sums a slice of the masks of a secure sum. */
const calls = {
  addUp(masks: readonly Mask[], begin: number, count: number): Uint32Array<ArrayBuffer> {
    const words = new Uint32Array(count);
    addMasks(words, masks, begin);
    return words;
  },
};

answerCalls(callerPort(), calls, (_, result) => [(result as Uint32Array<ArrayBuffer>).buffer]);
