import { answerAsExchange } from '../trainer/remote-exchange.ts';
import { callerPort } from './worker-thread.ts';

/** Entry point of the Web Worker that encodes updates and decodes merged fragments. */
answerAsExchange(callerPort());
