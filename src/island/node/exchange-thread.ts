import { callerPort } from '../../util/threads.ts';
import { answerAsExchange } from '../remote-exchange.ts';

/** The codecs' thread. */
answerAsExchange(callerPort());
