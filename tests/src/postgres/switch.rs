//! An address that leads to one server after the other, as a name does that moves with the primary.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::net::{TcpListener, TcpStream};
use tokio_util::task::AbortOnDropHandle;

/// The address. Connections end with the server that they lead to.
#[derive(Debug)]
pub struct Switch {
    target: Arc<Mutex<String>>,
    address: SocketAddr,
    _task: AbortOnDropHandle<()>,
}

impl Switch {
    /// One that leads to the server of `url`.
    pub async fn to(url: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let target = Arc::new(Mutex::new(url.to_owned()));
        let task = tokio::spawn(serve(listener, target.clone()));
        Self {
            target,
            address,
            _task: AbortOnDropHandle::new(task),
        }
    }

    /// Leads new connections to the server of `url`.
    pub fn turn(&self, url: &str) {
        *self.target.lock().expect("no panic") = url.to_owned();
    }

    /// The same url, by way of this address.
    pub fn url(&self) -> String {
        let url = self.target.lock().expect("no panic").clone();
        url.replace(server(&url), &self.address.to_string())
    }
}

/// `host:port` of a url.
fn server(url: &str) -> &str {
    let behind = url.split('@').nth(1).expect("a user");
    behind.split('/').next().expect("a host")
}

async fn serve(listener: TcpListener, target: Arc<Mutex<String>>) {
    while let Ok((mut client, _)) = listener.accept().await {
        let url = target.lock().expect("no panic").clone();
        tokio::spawn(async move {
            // A server that is gone is a connection that ends.
            if let Ok(mut server) = TcpStream::connect(server(&url)).await {
                // Nagle's algorithm would delay the end of every large message by 40 ms.
                let _ = (client.set_nodelay(true), server.set_nodelay(true));
                let _ = tokio::io::copy_bidirectional(&mut client, &mut server).await;
            }
        });
    }
}
