/** The worker thread of `finalMetrics`. */
import { answerCalls } from '../../util/remote-calls.ts';
import { callerPort } from '../../util/threads.ts';
import { heldOutMetrics } from './held-out-metrics.ts';

answerCalls(callerPort(), { heldOutMetrics }, () => []);
