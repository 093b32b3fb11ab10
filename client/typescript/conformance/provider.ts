/** The driver's requests to the mock provider. */

import { once } from "node:events";
import { Agent, get } from "node:http";
import { connect } from "node:net";
import { text } from "node:stream/consumers";

/**
 * An agent with one connection, which is open already, so that a request leaves before the event loop turns. A turn in
 * which a crowd makes its TLS handshakes can outlast the send spread. The mock provider closes no connection.
 */
export async function connectedAgent(url: string): Promise<Agent & Disposable> {
  const { hostname, port } = new URL(url);
  const socket = connect(Number(port), hostname);
  await once(socket, "connect");
  return Object.assign(new Agent({ keepAlive: true, maxSockets: 1 }), {
    createConnection: () => socket,
    [Symbol.dispose]: () => void socket.destroy(),
  });
}

/** Sends `GET url`, and returns the whole body of the response. */
export function callProvider(url: string, agent?: Agent): Promise<string> {
  return new Promise((resolve, reject) => get(url, { agent }, (it) => resolve(text(it))).on("error", reject));
}
