/** How an island begins the messages that say it trains differently from what the run asks for. */
export const PRECISION_NOTICE = 'training in float32:';
export const UNQUANTIZED_NOTICE = 'not quantizing the base:';
