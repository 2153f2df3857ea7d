/** The worker thread of `finalMetrics`. */
import { answerCalls } from '../../../util/remote-calls.ts';
import { callerPort } from '../../../util/threads.ts';
import { heldOutLoss, heldOutMetrics } from './held-out-metrics.ts';

answerCalls(callerPort(), { heldOutLoss, heldOutMetrics }, () => []);
