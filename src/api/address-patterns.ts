/** An address to put into invitations. An invalid one would produce links that do not work. */
export const HOST_AND_PORT = /^(\[[\da-f:.]+\]|[\w.-]+)(:\d{1,5})?$/i;
/** The value of a browser's Origin header. */
export const WEB_ORIGIN = /^[a-z][a-z\d+.-]*:\/\/[^/\s]+$/i;
