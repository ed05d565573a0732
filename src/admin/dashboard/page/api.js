// Requests to the dashboard's server. `routes.rs` lists the paths.

import { redraw } from "./dom.js";

const TOKEN_KEY = "slotcore-token";
/** Names the token of the login to the nodes. */
export const ACCOUNT_KEY = "slotcore-account";
/** Longer than the server waits for a node. */
const LIMIT_MS = 30_000;

/** The server has answered with an error. */
export class Refusal extends Error {
  /**
   * @param {number} status
   * @param {string} reason
   */
  constructor(status, reason) {
    super(reason.trim());
    this.status = status;
  }
}

/**
 * Returns the JSON of the response. Throws a `Refusal`, or the browser's error if no response comes.
 * @template T
 * @param {"GET" | "POST"} method
 * @param {string} path
 * @param {{ body?: string | object, limitMs?: number }} [options] A body that is no string is sent as JSON.
 * @returns {Promise<T>}
 */
export async function request(method, path, { body, limitMs = LIMIT_MS } = {}) {
  const token = sessionStorage.getItem(TOKEN_KEY);
  const account = sessionStorage.getItem(ACCOUNT_KEY);
  const response = await fetch(`api/${path}`, {
    method,
    body: typeof body === "object" ? JSON.stringify(body) : body,
    headers: { ...(token && { Authorization: `Bearer ${token}` }), ...(account && { "X-Account": account }) },
    signal: AbortSignal.timeout(limitMs),
  });
  if (response.status === 401) sessionStorage.removeItem(ACCOUNT_KEY);
  if (!response.ok) throw new Refusal(response.status, await response.text());
  return response.json();
}

/**
 * Logs in for as long as the tab is open.
 * @param {string} password
 */
export async function logIn(password) {
  sessionStorage.setItem(TOKEN_KEY, await request("POST", "login", { body: password }));
}

/** Logs in with the token in the address that the dashboard has printed, and takes it out of the address. */
export function takeToken() {
  const token = /^#token=([0-9a-f]+)$/.exec(location.hash)?.[1];
  if (!token) return;
  sessionStorage.setItem(TOKEN_KEY, token);
  history.replaceState(null, "", "#");
}

/**
 * Returns a sentence for an error of `request`.
 * @param {unknown} error
 */
export function explain(error) {
  return error instanceof Refusal ? error.message : "The dashboard does not answer.";
}

/**
 * The last answer to one request, which can be repeated.
 * @template T
 */
export class Query {
  /** @type {T | undefined} */
  value;
  error = "";
  isLoading = false;
  /** Resolves when no request is under way. */
  ended = Promise.resolve();
  #askedMs = -Infinity;
  #method;
  #path;

  /**
   * @param {"GET" | "POST"} method
   * @param {string} path
   */
  constructor(method, path) {
    this.#method = method;
    this.#path = path;
  }

  /**
   * Sends the request unless it is under way, and redraws the page with the answer.
   * @param {object} [body]
   */
  async load(body) {
    if (this.isLoading) return;
    this.ended = this.#send(body);
    await this.ended;
  }

  /** @param {object} [body] */
  async #send(body) {
    this.isLoading = true;
    redraw();
    try {
      this.value = await request(this.#method, this.#path, { body });
      this.error = "";
    } catch (error) {
      this.error = explain(error);
    }
    this.isLoading = false;
    this.#askedMs = performance.now();
    redraw();
  }

  /**
   * Sends the request if it has never been sent, or if its answer is older than `seconds`.
   * @param {number} seconds
   */
  loadEvery(seconds) {
    if (performance.now() - this.#askedMs >= seconds * 1000) void this.load();
  }
}
