/** An address to put into links: HOST, HOST:PORT, or a URL without a path. */
export const PUBLIC_ADDRESS = /^(https?:\/\/(?=[^/]+\/?$)|(?=[^/]+$))(\[[\da-f:.]+\]|[\w.-]+)(:\d{1,5})?\/?$/i;
/** The value of a browser's Origin header. */
export const WEB_ORIGIN = /^[a-z][a-z\d+.-]*:\/\/[^/\s]+$/i;
